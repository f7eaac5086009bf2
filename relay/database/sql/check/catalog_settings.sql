-- Overrides the settings that affect how PostgreSQL prints definitions, so that the output of catalog.sql does not
-- depend on the role's defaults.
SELECT pg_catalog.set_config('search_path', 'pg_catalog', true),
       pg_catalog.set_config('quote_all_identifiers', 'off', true),
       pg_catalog.set_config('standard_conforming_strings', 'on', true),
       pg_catalog.set_config('bytea_output', 'hex', true)
