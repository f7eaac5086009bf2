"""`python -m relay.demo.stand` is an alias of `python -m relay.local.devenv`."""

from relay.local.devenv import main

if __name__ == "__main__":
    main()
