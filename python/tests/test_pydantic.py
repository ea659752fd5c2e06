"""Pydantic models as states, payloads and replies."""

from __future__ import annotations

from datetime import date
from typing import Literal

from pydantic import BaseModel, Field
from test_keyed_classes import WithCluster

from quorate import Entity, Message
from quorate._typed import save


class Question(BaseModel):
    role: Literal["user"] = "user"
    asked_on: date = Field(alias="askedOn")


class Answer(BaseModel):
    role: Literal["assistant"] = "assistant"
    score: float


class Sourced(Answer):
    source: str = ""


class History(BaseModel):
    turns: list[Question | Answer] = []


class Chat(Entity[History]):
    def on_request(self, message: Message) -> History:
        self.state.turns += [Question.model_validate(message.payload), Answer(score=1)]
        return self.state


class Models(WithCluster):
    def test_a_model_is_a_state_a_payload_and_a_reply(self):
        self.start(Chat)
        question = Question(askedOn=date(2026, 1, 2))
        self.cluster.request("x@a", question)
        reply = self.cluster.request("x@a", question)
        self.assertEqual(History.model_validate(reply.payload), History(turns=[question, Answer(score=1)] * 2))

    def test_a_model_that_would_lose_fields_is_refused(self):
        with self.assertRaisesRegex(TypeError, "would not come back"):
            save(History, History(turns=[Sourced(score=1, source="a book")]))
