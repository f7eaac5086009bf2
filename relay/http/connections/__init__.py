"""Opens connections, keeps them for reuse, and reads responses from them."""
