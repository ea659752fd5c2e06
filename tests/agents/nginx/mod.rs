//! The proxy, compared with nginx.
