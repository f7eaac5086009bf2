"""Findings: diagnosed problems that need attention, shown by `relay status`, `relay check`, the dashboard and API."""
