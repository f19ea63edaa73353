"""The HTTP server that tasks call. Each answer is the number of POST requests so far."""

from __future__ import annotations

import sys

import uvloop
from aiohttp import web
from comparison.processes import HOST

posts = 0


async def answer(request: web.Request) -> web.Response:
    global posts
    await request.read()
    posts += request.method == "POST"
    return web.json_response(posts)


if __name__ == "__main__":
    app = web.Application()
    app.router.add_route("*", "/", answer)
    web.run_app(
        app, host=HOST, port=int(sys.argv[1]), access_log=None, loop=uvloop.new_event_loop()
    )
