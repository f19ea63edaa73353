"""Your handlers and their schedules. Run ./deploy.sh after each change."""

from quorate import task


@task("greet")
def greet(name: str) -> str:
    return f"Hello, {name}"
