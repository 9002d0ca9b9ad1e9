-- Two rows in each table.
DO $$ DECLARE name text; BEGIN
    FOR name IN SELECT relname FROM pg_class
        WHERE relnamespace = 'public'::regnamespace AND relkind IN ('r', 'p') AND NOT relispartition ORDER BY oid
    LOOP
        EXECUTE format('INSERT INTO %I VALUES (1, 1), (2, 2)', name);
    END LOOP;
END $$;
