"""Thumbnails: a handler, and a program that submits a hundred tasks for it.

    quorate up --nodes 3 --workers 2 --app examples.images      # in one terminal
    python -m examples.images                                   # in another

Run both commands in the root of the repository. QUORATE_URL selects another cluster.
"""

from __future__ import annotations

import asyncio
import sys
import zlib

from quorate import Context, GiveUp, TaskFailed, task


@task(queue="images", timeout=60, max_attempts=5)
def thumbnail(context: Context, pixels: bytes, width_px: int, every: int = 4) -> bytes:
    """Shrink a grey image by the factor *every* in both directions, and compress it."""
    if not pixels or len(pixels) % width_px:
        # `GiveUp` prevents retries, which would fail in the same way.
        raise GiveUp(f"{len(pixels)} pixels cannot be divided into rows of {width_px}")
    rows = [pixels[start : start + width_px] for start in range(0, len(pixels), width_px)]
    small = []
    for number, row in enumerate(rows[::every]):
        context.raise_if_cancelled()
        small.append(row[::every])
        context.progress({"rows": number + 1})
    return zlib.compress(b"".join(small))


async def make_thumbnails(images: list[bytes], width_px: int) -> list[bytes]:
    """Run a task for each image, however many there are, and return the results in order."""
    return [small async for small in thumbnail.amap(images, [width_px] * len(images))]


async def main() -> None:
    """Make a hundred thumbnails, and show the error for an invalid image."""
    images = [bytes((x * shade) % 256 for x in range(64 * 64)) for shade in range(100)]
    thumbnails = await make_thumbnails(images, width_px=64)
    sys.stdout.write(f"{len(thumbnails)} thumbnails, {sum(map(len, thumbnails)):,} bytes\n")

    broken = await thumbnail.using(priority="high").asubmit(b"torn", width_px=64)
    try:
        await broken.result(timeout=60)
    except TaskFailed as failed:
        sys.stdout.write(f"{failed}\n")


if __name__ == "__main__":
    asyncio.run(main())
