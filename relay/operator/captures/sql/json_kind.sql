-- Included by other statements: what to_jsonb produces for a non-null value of the pg_type row `t`. It is NULL for
-- jsonb, domains, composite types and types that may have their own cast, which can produce any JSON.
CASE WHEN t.oid = 'bool'::regtype THEN 'boolean'
     WHEN t.oid = ANY ('{int2,int4,int8,numeric,float4,float8}'::regtype[]) THEN 'number'
     WHEN t.oid = ANY ('{text,varchar,bpchar,uuid}'::regtype[]) OR t.typtype = 'e' THEN 'string'
     WHEN t.oid = ANY ('{date,timestamp,timestamptz}'::regtype[]) THEN 'timestamp'
     WHEN t.typcategory = 'A' THEN 'array'
END
