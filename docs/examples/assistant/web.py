"""The endpoints. They keep no state, so any process can serve any of them."""

from pathlib import Path
from typing import Annotated

import rota.web
from assistant import answer, app
from fastapi import Body, FastAPI, Request, Response
from fastapi.responses import FileResponse, JSONResponse
from pydantic import SecretStr
from rota import NotFound, Refused, UsageError

api = FastAPI()


@api.exception_handler(NotFound)
@api.exception_handler(Refused)
@api.exception_handler(UsageError)
def report(_: Request, error: Exception) -> JSONResponse:
    return JSONResponse({"detail": str(error)}, 404 if isinstance(error, NotFound) else 400)


@api.get("/")
def page() -> FileResponse:
    return FileResponse(Path(__file__).with_name("index.html"))


@api.post("/answers")
async def ask(question: Annotated[str, Body()], api_key: Annotated[SecretStr, Body()]) -> str:
    tokens = len(question) // 4 + 500  # an estimate for the question and its answer
    return (await answer.call(question, tokens, api_key).asubmit()).id


@api.get("/answers/{job}")
async def follow(job: str, request: Request) -> Response:
    return await rota.web.events(app, job, request)


@api.post("/answers/{job}/decision")
async def decide(job: str, token: Annotated[str, Body()], approvals: dict[str, bool]) -> None:
    await app.async_client.signal(job, token, {"approvals": approvals})


@api.post("/answers/{job}/stop")
async def stop(job: str) -> None:
    await app.async_client.cancel(job, running=True)
