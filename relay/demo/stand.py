"""`python -m relay.demo.stand` is another name for `python -m relay.local.stand`."""

from relay.local.stand import main

if __name__ == "__main__":
    main()
