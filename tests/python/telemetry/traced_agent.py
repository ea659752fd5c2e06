"""A keyed agent that passes each request on to the agent `clerk`, from a span of its own. It sets up no tracer provider."""

from opentelemetry import trace

from quorate import Agent, Entity, Reject, current_trace

agent = Agent()
tracer = trace.get_tracer("test")


@agent.keyed()
class Desk(Entity[dict]):
    def initial_state(self):
        return {}

    def on_request(self, message):
        if message.payload == "no":
            raise Reject("not today")
        with tracer.start_as_current_span("think"):
            self.send("clerk", "file this")
        return current_trace()

    def on_read(self, request):
        return current_trace()


@agent.on_message
def file(message):
    print("filed", current_trace())


agent.run()
