"""The findings: the problems that need attention, which `relay status`, `relay check`, dashboard and API show."""
