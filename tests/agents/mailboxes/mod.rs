//! Limits of mailboxes, and fairness between their users.
