"""The language model: the OpenAI-compatible server at `OPENAI_BASE_URL`, or a stand-in if that is not set."""

import asyncio
import os
import random
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Literal

from quorate import Reject

INSTRUCTIONS = "You are a helpful assistant. Answer briefly, in plain text."
MAX_TOKENS = 1000


@dataclass
class Turn:
    role: Literal["user", "assistant"]
    text: str


async def stand_in(turns: list[Turn], emit: Callable[[str], None]) -> str:
    """Like a model, it takes a while, and the same question may get another answer."""
    text = f"{random.choice(['Interesting.', 'I see.', 'Good point.', 'Tell me more.'])} You said: {turns[-1].text}"
    for start in range(0, len(text), 4):
        emit(text[start : start + 4])
        await asyncio.sleep(0.04)
    return text


answer = stand_in

if os.environ.get("OPENAI_BASE_URL"):
    import openai

    MODEL = os.environ["OPENAI_MODEL"]
    # The cluster retries a failed answer, also one that breaks off halfway. Local servers accept any key.
    client = openai.AsyncOpenAI(api_key=os.environ.get("OPENAI_API_KEY", "unused"), max_retries=0, timeout=60)

    async def complete(turns: list[Turn], emit: Callable[[str], None]) -> str:
        """Emits the pieces of the answer as they arrive, and returns all of it."""
        messages: list[Any] = [{"role": "system", "content": INSTRUCTIONS}]
        messages += [{"role": turn.role, "content": turn.text} for turn in turns]
        try:
            stream = await client.chat.completions.create(
                model=MODEL, messages=messages, max_completion_tokens=MAX_TOKENS, stream=True
            )
        except openai.BadRequestError as error:
            print(f"the model refused a request: {error}", flush=True)
            raise Reject("The model refused this conversation. It may be too long.") from error
        text, is_finished = "", False
        # A cancellation closes the connection here, which stops the model.
        async with stream:
            async for chunk in stream:
                for choice in chunk.choices:
                    is_finished = is_finished or bool(choice.finish_reason)
                    if piece := choice.delta.content:
                        emit(piece)
                        text += piece
        if not is_finished:
            raise ConnectionError("the model's stream ended before its answer was complete")
        return text

    answer = complete
