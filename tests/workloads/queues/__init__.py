"""Paused queues, bulk operations, and workers that drain or whose node is silent."""
