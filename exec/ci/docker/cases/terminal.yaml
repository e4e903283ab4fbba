# With `tty`, the input is a terminal.
x-sim: { check: check }
services:
  idle: { image: toolbox }
  check:
    image: toolbox
    tty: true
    entrypoint: [sh, -exc]
    command:
      - |
        tty
