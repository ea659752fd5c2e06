"""A site with pools of connections to PostgreSQL and Redis. It knows nothing of Quorate.

`POST /N` stores an order in both, and `GET /` lists the orders of each.
"""

import json
import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg
import redis
from psycopg_pool import ConnectionPool

pool = ConnectionPool(os.environ["DATABASE_URL"], min_size=4, check=ConnectionPool.check_connection, timeout=5, open=True)
cache = redis.Redis.from_url(os.environ["REDIS_URL"])


class Handler(BaseHTTPRequestHandler):
    def store(self) -> object:
        order = int(self.path[1:])
        with pool.connection() as connection:
            connection.execute("CREATE TABLE IF NOT EXISTS orders (id integer PRIMARY KEY)")
            connection.execute("INSERT INTO orders VALUES (%s)", [order])
        cache.sadd("orders", order)
        return order

    def read(self) -> object:
        with pool.connection() as connection:
            rows = [order for (order,) in connection.execute("SELECT id FROM orders")]
        return {"db": rows, "cache": [int(order) for order in cache.smembers("orders")]}

    def respond(self) -> None:
        try:
            status, body = 200, self.store() if self.command == "POST" else self.read()
        except (psycopg.Error, redis.RedisError) as error:
            print(error, flush=True)
            status, body = 500, str(error)
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    do_GET = do_POST = respond


ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
