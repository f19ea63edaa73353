"""Fault-injection tests: experiments, simulation and checkers of Quorate's promises.

A promise is a guarantee that Quorate gives its users, for example that no acknowledged task is
lost. Each checker tests one promise against the record of a run.
"""

if __name__ == "chaos":  # Programs written for Quorate 0.1.0 import this package as `chaos`.
    from quorate import former_names

    _IS_FORMER_NAME = True
    __path__ = former_names.path_of(__name__, __path__)
else:
    from quorate.cluster import compiled

    # To plant a bug, this package replaces functions of the product at run time. Compiled modules
    # cannot be patched, so use the Python sources instead.
    compiled.forgo()
