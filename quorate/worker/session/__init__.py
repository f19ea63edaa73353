"""A worker's session with the cluster: its leases, its connections and its heartbeats.

It calls no handler. `session.py` decides without I/O, and `session_driver.py` carries that out.
"""
