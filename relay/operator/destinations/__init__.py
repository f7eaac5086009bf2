"""Registers, pauses, resumes and retires destinations, and shows how they are configured."""
