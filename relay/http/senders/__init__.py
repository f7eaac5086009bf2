"""The sender that other packages use for a delivery. `relay.http.endpoints` has its subclasses for endpoints."""
