"""Handlers with large data and results."""

from quorate.node import Context, task


@task("longer")
async def longer(photo: bytes) -> bytes:
    return photo + b"!"


@task("album", process=True)
def album(context: Context, photo: bytes) -> list[bytes]:
    return context.all([*context.dependencies, context.step("longer", longer, photo)]).result()
