-- Returns the first `limit` jobs of a lane: the ordered queue of one entity at one endpoint.
--
-- locks   none.
-- index   job_lane; changed_position_entity and job_pkey if one of the jobs has moved.
-- order   none.
\ir first_jobs_in_lane.sql
