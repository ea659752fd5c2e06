"""Workers that offer their Docker Engine through their session, and the Compose set-up."""
