"""What the dashboard and the API have only with the section `databases`."""
