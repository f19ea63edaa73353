"""The replicated state machine, the Raft log, and the replica that connects them."""

# A program that runs in the repository's root directory can still import this package as `cluster`,
# its name in Quorate 0.1.0.
if __name__ == "cluster":
    from quorate import former_names

    _IS_FORMER_NAME = True
    __path__ = former_names.path_of(__name__, __path__)
