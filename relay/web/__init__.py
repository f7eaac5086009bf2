"""The HTTP servers: health probes, metrics, wake requests, the dashboard and its API, and the customer portal."""
