"""A LangGraph chat agent. LangGraph's own checkpointer keeps the conversations in SQLite, in the state directory."""

import os
from pathlib import Path

from langchain_core.messages import AIMessage, AnyMessage, HumanMessage
from langchain_core.runnables import RunnableLambda
from langgraph.checkpoint.sqlite import SqliteSaver
from langgraph.graph import START, MessagesState, StateGraph

from quorate import Agent, Message


def recite(messages: list[AnyMessage]) -> AIMessage:
    said = [str(message.content) for message in messages if isinstance(message, HumanMessage)]
    return AIMessage(f"So far you said: {' / '.join(said)}")


# A stand-in that needs no network and no key. Any LangChain chat model can take its place.
model = RunnableLambda(recite)


def chat(state: MessagesState) -> MessagesState:
    return {"messages": [model.invoke(state["messages"])]}


builder = StateGraph(MessagesState).add_node(chat).add_edge(START, "chat")
agent = Agent()

with SqliteSaver.from_conn_string(str(Path(os.environ["QUORATE_STATE_DIR"], "chats.sqlite"))) as checkpointer:
    graph = builder.compile(checkpointer=checkpointer)

    @agent.on_request
    def answer(request: Message) -> str:
        # A request may be delivered twice. LangGraph replaces a message whose id it knows, instead of appending it.
        question = HumanMessage(str(request.payload), id=request.id)
        result = graph.invoke({"messages": [question]}, {"configurable": {"thread_id": request.key or request.sender}})
        return str(result["messages"][-1].content)

    agent.run()
