"""Messages: they start their task, and go to a next one if it completes without reading them."""
