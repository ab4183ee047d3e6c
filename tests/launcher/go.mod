module quorate/tests/launcher

go 1.27.0
