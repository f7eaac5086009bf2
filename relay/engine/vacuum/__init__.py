"""Where a scan of the job table begins and how often it runs, so that it stays cheap and misses no job."""
