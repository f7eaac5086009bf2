"""The findings: one rule for what needs attention, which `relay status`, `relay check`, dashboard and API show."""
