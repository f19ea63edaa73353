"""Reads and writes commands as the user's shell needs them."""

from __future__ import annotations

import re
import shlex
import sys
from subprocess import list2cmdline

# A comment, a word in single quotes, or else a word by the rules of Windows. A comment needs two
# spaces before it, because PowerShell passes the argument '#' without its quotes.
_WORD = r"""(  +# .*)|(--[\w-]+=|)'([^']*)'(?!\S)|(?:\\[\\"]|"(?:\\.|[^"])*"?|\S)+"""
_QUOTED = r"""\\.|'[^']*'|"(?:\\.|[^"\\])*\""""
_OPERATORS = r"[|&;<>]+"


def with_double_quotes(line: str) -> str:
    """Rewrite the words in single quotes of a Windows command line, and drop its comment."""

    def rewritten(word: re.Match[str]) -> str:
        comment, option, quoted = word.groups()
        if comment:
            return ""
        return word[0] if quoted is None else list2cmdline([option + quoted])

    return re.sub(_WORD, rewritten, line)


def _refuse_outside_quotes(line: str, signs: str) -> None:
    # Escaped characters and quoted texts mean nothing to a shell, so replace each by a letter.
    if found := re.search(signs, re.sub(_QUOTED, "x", line, flags=re.DOTALL)):
        raise ValueError(
            f"{found[0]!r} needs a shell, but the command runs without one: write sh -c '…', or"
            " put it into quotes if it is a part of an argument"
        )


if sys.platform != "win32":
    CURL = "curl"
    LOST_QUOTES_HINT = ""

    def split(line: str) -> list[str]:
        """The words of a command, as a shell splits it. Nothing in double quotes is expanded.

        Raises:
            ValueError: a quote is open, or a shell would read *line* differently.
        """
        words = shlex.split(line)
        _refuse_outside_quotes(line, rf"{_OPERATORS}|[()`$*?\[\r\n]|(?<!\S)[#~]")
        for quoted in re.findall(_QUOTED, line, flags=re.DOTALL):
            escapes = [] if quoted[0] == "'" else re.findall(r"\\(.)", quoted, flags=re.DOTALL)
            # A shell would remove these backslashes, and `shlex` keeps them.
            if kept := set(escapes) & set("$`\n" if quoted[0] == '"' else "\n"):
                raise ValueError(f"remove the backslash before {min(kept)!r}")
        return words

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
    from quorate.base.system import windows

    CURL = "curl.exe"  # In PowerShell 5, `curl` is another command.
    LOST_QUOTES_HINT = '; PowerShell before 7.3 drops each " unless you write \\"'

    def split(line: str) -> list[str]:
        _refuse_outside_quotes(line, _OPERATORS)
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
