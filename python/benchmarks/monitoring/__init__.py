"""Error rates of drift alerts, rollout decisions and quality estimates on real traffic."""
