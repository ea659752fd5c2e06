"""Single sign-on, with nanoidp and Glewlwyd as issuers."""
