"""`python -m relay.demo.stand` is another name for `python -m relay.local.devenv`."""

from relay.local.devenv import main

if __name__ == "__main__":
    main()
