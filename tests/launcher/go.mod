module quorate/tests/launcher

go 1.26.0
