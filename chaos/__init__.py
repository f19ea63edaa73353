"""Fault-injection tests: experiments, simulation and checkers of Quorate's promises."""

if __name__ == "chaos":  # Programs written for Quorate 0.1.0 import this package as `chaos`.
    from quorate import former_names

    _IS_FORMER_NAME = True
    __path__ = former_names.path_of(__name__, __path__)
else:
    from quorate.cluster import compiled

    # Planted bugs replace functions of the product. This is not possible in compiled modules.
    compiled.forgo()
