-- Included by other statements: whether any destination subscribes to incident events.
EXISTS (SELECT
          FROM outbox.destination d
         WHERE d.retired_at IS NULL AND d.topics && '{relay.*,relay.job.*,relay.job.delayed,relay.job.recovered}')
