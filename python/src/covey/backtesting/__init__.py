"""Rolling backtests of forecasts. `covey dataset backtest` runs this package too."""

from .folds import backtest
from .metrics import Backtest

__all__ = ["Backtest", "backtest"]
