"""The timers that all clients share, in seconds. The table in docs/internals/client-protocol.md explains them."""

PROBE_AFTER = 0.25
PATIENCE = 0.5
PATIENCE_MAX = 3.0
TIMEOUT = 12.0
TIMER_SLACK = 0.1
REDIAL_MIN = 0.02
REDIAL = 1.0
REDIAL_MAX = 5.0
IDLE_MAX = 30
SEED_WAIT = 1.0
LOGIN_PAUSE = 1
LOGIN_PAUSE_MAX = 30

# These divide a session's TTL.
KEEPALIVE_DIVISOR = 6
STREAM_SILENCE_DIVISOR = 3
