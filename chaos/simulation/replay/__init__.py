"""The replay of a simulated run: one HTML page in which you step through the nodes' logs."""
