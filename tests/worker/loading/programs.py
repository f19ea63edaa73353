"""Writes the files of a program."""


def write_program(directory, files):
    """Write the sources by their paths. Each may use `resource`, `schedule` and `task`."""
    for name, source in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(f"from quorate import resource, schedule, task\n{source}\n")
