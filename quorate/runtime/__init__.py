"""What clients, workers and nodes need of their own process, such as threads and signals."""
