-- Returns the position of the unfinished portal resend to the endpoint `name`, if it was saved within the last 7 days.
--
-- locks   none.
-- index   resend_position_pkey.
SELECT p.fields, p.cursor
  FROM outbox.resend_position p
 WHERE p.endpoint = %(name)s::text AND p.saved_at > now() - interval '7 days'
