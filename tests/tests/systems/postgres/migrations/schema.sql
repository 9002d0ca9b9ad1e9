-- A table for each kind of migration in changes.sql.
CREATE TYPE colour AS ENUM ('red', 'blue');
CREATE TABLE scaled (id int PRIMARY KEY, v int NOT NULL);
CREATE TABLE filled (LIKE scaled INCLUDING ALL);
CREATE TABLE swapped (LIKE scaled INCLUDING ALL);
CREATE TABLE keyed (LIKE scaled INCLUDING ALL);
CREATE TABLE slim (LIKE scaled INCLUDING ALL);
CREATE TABLE parent (LIKE scaled INCLUDING ALL);
CREATE TABLE child (id int PRIMARY KEY, v int REFERENCES parent);
CREATE TABLE strict (id int PRIMARY KEY, v int UNIQUE);
CREATE TABLE derived (LIKE scaled INCLUDING ALL, twice int GENERATED ALWAYS AS (v * 2) STORED);
CREATE TABLE renamed (LIKE derived INCLUDING ALL);
CREATE TABLE labelled (LIKE scaled INCLUDING ALL, colour colour DEFAULT 'blue');
CREATE TABLE parted (LIKE scaled INCLUDING ALL) PARTITION BY LIST (id);
CREATE TABLE part_1 PARTITION OF parted FOR VALUES IN (1);
CREATE TABLE part_2 PARTITION OF parted FOR VALUES IN (2);
