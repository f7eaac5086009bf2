"""The portal: the pages on which the customers of an application look after their endpoints."""
