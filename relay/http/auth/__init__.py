"""Gives a request the credential that the setting `auth` asks for, and renews that credential."""
