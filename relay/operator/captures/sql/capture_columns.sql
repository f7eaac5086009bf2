-- The columns of each captured table, with the JSON type that to_jsonb gives their non-null values.
-- json_type is NULL for all other types, since a jsonb column or a type with its own cast can produce any JSON.
--
-- locks   none on the captured tables; it reads only the catalog.
-- order   each table's columns are in the order of its definition.
SELECT c.tbl::text AS "table", a.attname::text AS name,
       CASE WHEN a.atttypid = 'bool'::regtype THEN 'boolean'
            WHEN a.atttypid = ANY ('{int2,int4,int8,numeric,float4,float8}'::regtype[]) THEN 'number'
            WHEN a.atttypid = ANY ('{text,varchar,bpchar,uuid,date,timestamp,timestamptz}'::regtype[]) THEN 'string'
       END AS json_type
  FROM outbox.captures() c
  JOIN pg_attribute a ON a.attrelid = c.tbl AND a.attnum > 0 AND NOT a.attisdropped
 ORDER BY a.attrelid, a.attnum
