-- Each line is a transaction.
ALTER TABLE scaled ALTER v TYPE int USING v * 60;
ALTER TABLE filled ADD unit text DEFAULT 'kg'; ALTER TABLE filled ALTER unit DROP DEFAULT;
VACUUM FULL filled;
DROP TABLE swapped; CREATE TABLE swapped (id text PRIMARY KEY, day date); INSERT INTO swapped VALUES ('a');
ALTER TABLE keyed DROP CONSTRAINT keyed_pkey, ADD PRIMARY KEY (id, v); INSERT INTO keyed VALUES (1, 2);
ALTER TABLE slim DROP v; INSERT INTO slim VALUES (3);
ALTER TABLE parent ALTER id TYPE bigint;
ALTER TABLE child ADD remark text;
ALTER TABLE strict DROP CONSTRAINT strict_v_key; INSERT INTO strict VALUES (3, NULL);
UPDATE strict SET v = 1; ALTER TABLE strict ALTER v SET NOT NULL, ALTER v SET DEFAULT 4;
ALTER TABLE derived DROP twice, ADD twice int GENERATED ALWAYS AS (v + v + 1) STORED;
ALTER TABLE renamed RENAME v TO w;
ALTER TYPE colour RENAME VALUE 'blue' TO 'teal';
DROP TABLE part_1; ALTER TABLE parted DETACH PARTITION part_2;
CREATE TABLE part_3 PARTITION OF parted FOR VALUES IN (3); INSERT INTO parted VALUES (3, 3);
CREATE TABLE added (id serial PRIMARY KEY, at timestamptz NOT NULL DEFAULT now());
