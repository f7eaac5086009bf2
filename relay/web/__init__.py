"""The HTTP servers: health, metrics, wake requests, the dashboard with its API, and the customers' portal."""
