"""The customer portal: web pages on which an application's customers manage their webhook endpoints."""
