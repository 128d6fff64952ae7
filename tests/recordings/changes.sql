CREATE EXTENSION hstore;
CREATE TABLE documents (id int PRIMARY KEY, views int, body text);
CREATE TABLE stock (shop text, item bigint, views int, body text, PRIMARY KEY (shop, item));
CREATE TABLE pages (id text PRIMARY KEY, views int, body text);
CREATE TABLE readings (id uuid, day date, price numeric(6, 2), tag bytea, views int, body text, PRIMARY KEY (id, day, price, tag));
CREATE TABLE kinds (
    id int PRIMARY KEY, views int, body text, settings jsonb, picture bytea, words text[], ints int[], longs bigint[], uuids uuid[],
    documents jsonb[], pictures bytea[], floats float8[], labels hstore, amount numeric, fixed numeric(80, 2)
);
CREATE TABLE done (id int PRIMARY KEY);

-- Debezium sees nothing of `padding`. It makes each row so long that Postgres moves all values above 24 bytes out of it.
DO $$ DECLARE one record; BEGIN
    FOR one IN SELECT * FROM pg_attribute WHERE attrelid = 'kinds'::regclass AND attlen = -1 LOOP
        EXECUTE format('ALTER TABLE kinds ALTER %I SET STORAGE EXTERNAL', one.attname); END LOOP; END $$;
DO $$ DECLARE name text; BEGIN
    FOREACH name IN ARRAY '{documents, stock, pages, readings, kinds}'::text[] LOOP
        EXECUTE format('ALTER TABLE %I ADD padding text DEFAULT repeat(''.'', 3000), ALTER padding SET STORAGE PLAIN', name); END LOOP; END $$;
CREATE PUBLICATION dbz_publication FOR ALL TABLES;
SELECT pg_create_logical_replication_slot('debezium', 'pgoutput');

INSERT INTO documents VALUES (1, 1, 'A text that is stored outside of its row');
UPDATE documents SET views = 2;
UPDATE documents SET views = 3, id = 2;
UPDATE documents SET views = 4;
UPDATE documents SET views = 5, id = 3;
DELETE FROM documents;

INSERT INTO stock VALUES ('north', 1, 1, 'A text that is stored outside of its row');
UPDATE stock SET views = 2, shop = 'a,"b"=\ {ü}';
UPDATE stock SET views = 3, item = 9007199254740993;

INSERT INTO pages VALUES ('007', 1, 'A text that is stored outside of its row');
UPDATE pages SET views = 2, id = E'two\nlines';
UPDATE pages SET views = 3, id = 'home';

INSERT INTO readings VALUES ('00000000-0000-0000-0000-000000000001', '2026-01-01', 12.34, '\x00ff', 1, 'A text that is stored outside of its row');
UPDATE readings SET views = 2, day = '2026-01-02';

INSERT INTO kinds VALUES (
    1, 1, 'A text that is stored outside of its row', '{"theme": "dark", "sizes": [1, 2, 3]}', 'Bytes that are stored outside of their row',
    '{one, two, three}', '{1, 2, 3}', '{4, 5, 6}', '{00000000-0000-0000-0000-000000000001}', ARRAY['{"a": 1}'::jsonb], '{abc, def}',
    '{1.5, 2.5}', 'colour => green, size => large', (repeat('1234567890', 7) || '.5')::numeric, (repeat('1234567890', 7) || '.25')::numeric
);
UPDATE kinds SET views = 2;
UPDATE kinds SET views = 3, id = 2;

INSERT INTO done VALUES (1);
