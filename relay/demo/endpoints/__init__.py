"""`relay demo --tenants`: delivers to the endpoints of several customers, one of which has an outage."""
