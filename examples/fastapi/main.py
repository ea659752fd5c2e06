"""An ordinary FastAPI service. Nothing in it is specific to Quorate."""

from fastapi import FastAPI
from pydantic import BaseModel, Field

GREETING = "Hello"

app = FastAPI()


class Guest(BaseModel):
    name: str = Field(min_length=1, max_length=100)


@app.post("/greet")
def greet(guest: Guest) -> dict[str, str]:
    return {"text": f"{GREETING}, {guest.name}!"}


@app.get("/health")
def health() -> str:
    return "ok"
