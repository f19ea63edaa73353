"""`quorate login`, for a user whose browser is on another host."""

import subprocess


def log_in(terminal, visit):
    """*visit* gets the login page, and returns the address to paste. Returns the output."""
    with subprocess.Popen(
        terminal.command("login", "--no-browser"),
        env=terminal.environment,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as process:
        said = ""
        for line in process.stdout:
            if line.startswith("http"):
                return process.communicate(f"{visit(line.strip())}\n", 60)[0]
            said += line
    return said
