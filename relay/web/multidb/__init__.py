"""What the web server needs for several databases and for sleep: paths that name a database, and the wake request."""
