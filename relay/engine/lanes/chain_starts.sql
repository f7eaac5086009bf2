-- Whether settle_lanes.sql starts the holder `j`, rather than only unblocking it. This file is a fragment.
(h.chain AND j.run_at <= now() AND (j.payload IS NOT NULL OR j.body IS NOT NULL))
