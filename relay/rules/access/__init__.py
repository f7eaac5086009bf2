"""Which addresses the relay may connect to, where a token may go, and when it needs a new one."""
