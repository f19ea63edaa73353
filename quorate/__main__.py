"""Makes `python -m quorate` the same as the command `quorate`."""

from quorate.cli.main import main

main()
