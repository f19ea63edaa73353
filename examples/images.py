"""Thumbnails: a handler, and a program that submits a hundred tasks for it.

    quorate up --nodes 3 --workers 2 --app examples.images      # in one terminal
    python -m examples.images http://127.0.0.1:5000             # in another

Run both commands in the root of the repository.
"""

from __future__ import annotations

import asyncio
import sys
import zlib

from quorate import Client, Context, GiveUp, TaskFailed, task


@task("images.thumbnail", queue="images", timeout=60, max_attempts=5)
def thumbnail(context: Context, pixels: bytes, width_px: int, every: int = 4) -> bytes:
    """Shrink a grey image by the factor *every* in both directions, and compress it."""
    if not pixels or len(pixels) % width_px:
        # `GiveUp` prevents retries, which would fail in the same way.
        raise GiveUp(f"{len(pixels)} pixels cannot be divided into rows of {width_px}")
    rows = [pixels[start : start + width_px] for start in range(0, len(pixels), width_px)]
    small = []
    for number, row in enumerate(rows[::every]):
        if context.is_cancelled:
            break
        small.append(row[::every])
        context.progress({"rows": number + 1})
    return zlib.compress(b"".join(small))


async def make_thumbnails(client: Client, images: list[bytes], width_px: int) -> list[bytes]:
    """Submit a task for each image, and wait for all results."""
    # Type checkers report wrong arguments. At run time, `submission` raises an exception for them.
    handles = await client.submit_many(
        [thumbnail.submission(image, width_px=width_px) for image in images]
    )
    return list(await asyncio.gather(*(handle.result(timeout=60) for handle in handles)))


async def main(urls: list[str]) -> None:
    """Make a hundred thumbnails, and show the error for an invalid image."""
    images = [bytes((x * shade) % 256 for x in range(64 * 64)) for shade in range(100)]
    async with Client(urls) as client:
        thumbnails = await make_thumbnails(client, images, width_px=64)
        sys.stdout.write(f"{len(thumbnails)} thumbnails, {sum(map(len, thumbnails)):,} bytes\n")

        broken = await client.submit(thumbnail.using(priority="high"), b"torn", width_px=64)
        try:
            await broken.result(timeout=60)
        except TaskFailed as failed:
            sys.stdout.write(f"{failed}\n")


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1:] or ["http://127.0.0.1:5000"]))
