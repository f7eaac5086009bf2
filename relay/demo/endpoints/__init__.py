"""`relay demo --tenants`: customers with endpoints of their own, one of which has an outage."""
