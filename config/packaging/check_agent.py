"""The agent of the package check. It replies with its process id, which shows whether it was restarted."""

import os

import quorate

agent = quorate.Agent()


@agent.on_request
def identify(message: quorate.Message) -> str:
    return f"{message.payload} version={quorate.__version__} uid={os.getuid()} pid={os.getpid()}"


agent.run()
