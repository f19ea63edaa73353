"""The records, constants and texts that the state machine has in common with clients and workers.

They are as pure as the state machine, and import only each other. Paths in their comments begin in
`cluster/state_machine/`.
"""
