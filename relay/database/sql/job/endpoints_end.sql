-- SQL fragment: a string that sorts after every endpoint name (these start with `ep.`). It is 'eq', except in
-- collations such as Azerbaijani, which sort `q` before `p`.
--
-- A collation that ignores the dot sorts a destination such as `epay` among the endpoints. A scan that skips the
-- endpoints must therefore resume at this string or at the next registered destination, whichever comes first.
-- outbox.after_endpoints always assumes 'eq', so its callers must check that its result advances the scan.
--
-- locks   none.
CASE WHEN 'eq'::text > 'ep.' THEN 'eq' ELSE 'er' END
