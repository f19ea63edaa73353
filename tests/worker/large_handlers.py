"""Handlers with large data and results."""

from quorate import Context, Encrypted, task


@task("longer")
async def longer(photo: bytes) -> bytes:
    return photo + b"!"


@task("album", process=True)
def album(context: Context, photo: bytes) -> list[bytes]:
    return context.all([*context.dependencies, context.step("longer", longer, photo)]).result()


def draw(size: int) -> bytes:
    return b"plain-marker" * (size // 12)


def draw_secretly(size: int) -> Encrypted[bytes]:
    return b"secret-marker" * (size // 13)


@task("gallery", process=True)
def gallery(context: Context, size: int) -> list[int]:
    images = context.all(context.step(each.__name__, each, size) for each in (draw, draw_secretly))
    sizes = [len(each) for each in images.result()]
    context.signal("go").result()
    return sizes
