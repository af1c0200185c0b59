"""The launcher, fixtures, reference models and test servers that the tests of every area share."""
