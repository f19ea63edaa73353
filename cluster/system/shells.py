"""Reads and writes commands as the user's shell needs them."""

from __future__ import annotations

import re
import shlex
import sys
from subprocess import list2cmdline

# A comment, a word in single quotes, or else a word by the rules of Windows. A comment needs two
# spaces before it, because PowerShell passes the argument '#' without its quotes.
_WORD = r"""(  +# .*)|(--[\w-]+=|)'([^']*)'(?!\S)|(?:\\[\\"]|"(?:\\.|[^"])*"?|\S)+"""


def with_double_quotes(line: str) -> str:
    """Rewrite the words in single quotes of a Windows command line, and drop its comment."""

    def rewritten(word: re.Match[str]) -> str:
        comment, option, quoted = word.groups()
        if comment:
            return ""
        return word[0] if quoted is None else list2cmdline([option + quoted])

    return re.sub(_WORD, rewritten, line)


def operator_in(line: str) -> str | None:
    """The first word of *line* that a shell would take for a pipe, a list or a redirection."""
    # Escaped characters and quoted texts are no operators, so replace each by a neutral character.
    unquoted = re.sub(r"""\\.|'[^']*'|"(?:\\.|[^"])*\"""", "_", line)
    return next((word for word in unquoted.split() if re.match(r"\d?[|&;<>]", word)), None)


if sys.platform != "win32":
    CURL = "curl"
    LOST_QUOTES_HINT = ""

    def split(line: str) -> list[str]:
        """The words of a command, without expanding any. Raises `ValueError` for open quotes."""
        return shlex.split(line)

    def read_single_quotes() -> None:
        """Make `sys.argv` respect single quotes and comments. Here, the shell has done so."""

    def setting(variable: str, value: str) -> list[str]:
        """The lines that set an environment variable."""
        return [f"export {variable}={value}"]

    def posting(url: str, body: str) -> list[str]:
        """The lines that POST a JSON body."""
        return [
            f"curl -X POST {url} \\",
            '  -H "Content-Type: application/json" \\',
            f"  -d {shlex.quote(body)}",
        ]

else:
    from quorate.cluster.system import windows

    CURL = "curl.exe"  # In PowerShell 5, `curl` is another command.
    LOST_QUOTES_HINT = '; PowerShell before 7.3 drops each " unless you write \\"'

    def split(line: str) -> list[str]:
        return windows.split_command_line(with_double_quotes(line))

    def read_single_quotes() -> None:
        """cmd.exe passes the line as it was typed, and Python knows only double quotes."""
        typed, arguments = windows.command_line(), sys.argv[1:]
        first = len(sys.orig_argv) - len(arguments)  # Where the program's own arguments begin.
        # If they differ from those of the command line, the program has set `sys.argv` itself.
        if (line := with_double_quotes(typed)) != typed and sys.orig_argv[first:] == arguments:
            sys.argv[1:] = sys.orig_argv[first:] = windows.split_command_line(line)[first:]

    def setting(variable: str, value: str) -> list[str]:
        return _for_both(f"set {variable}={value}", f"$env:{variable} = '{value}'")

    def posting(url: str, body: str) -> list[str]:
        quoted = body.replace("'", "''")
        return _for_both(
            list2cmdline([CURL, url, "-H", "Content-Type: application/json", "-d", body]),
            f"Invoke-RestMethod {url} -Method Post -ContentType application/json -Body '{quoted}'",
        )

    def _for_both(cmd: str, powershell: str) -> list[str]:
        return ["In cmd.exe:", f"  {cmd}", "In PowerShell:", f"  {powershell}"]
