"""A minimal HTTP/1.1 client for deliveries, with keep-alive connections and only the features that the relay needs."""
