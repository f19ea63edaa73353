"""The replicated state machine, the Raft log, and the replica that connects them."""

# Programs that run in the root directory of a clone can import this package by its former name.
if __name__ == "cluster":
    from quorate import former_names

    _IS_FORMER_NAME = True
    __path__ = former_names.path_of(__name__, __path__)
