"""An ASGI program for uvicorn, which answers every request with 200."""

from collections.abc import Awaitable, Callable

Message = dict[str, object]


async def app(scope: Message, _receive: object, send: Callable[[Message], Awaitable[None]]) -> None:
    if scope["type"] == "http":
        await send({"type": "http.response.start", "status": 200})
        await send({"type": "http.response.body", "body": b"ok"})
