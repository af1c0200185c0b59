# Trains on January and February, and decides on later payments.
kind: Dataset
name: fraud
service: fraud
spine: {view: outcomes, from: 2025-01-01, until: 2025-03-01}
label: fraud
---
kind: Training
id: fraud-first
dataset: fraud
algorithm: gradient_boosting
parameters: {n_estimators: 40, num_leaves: 8}
# Only the rules below read the account.
exclude: [cards__account_id, accounts__payment_limit, accounts__frozen]
model: fraud
alias: champion
---
kind: Deployment
name: fraud
model: fraud
alias: champion
log_predictions: true
# A payment without a chargeback after 30 days is legitimate.
labels: {maturity: 30d, default: false}
outputs:
  - name: reasons
    rules:
      - {code: ACCOUNT_FROZEN, when: accounts__frozen}
      - {code: OVER_LIMIT, when: amount > accounts__payment_limit}
      - {code: HIGH_SCORE, when: prediction > 0.3}
      - {code: VELOCITY, when: card_payments__count_1h >= 3}
  - name: decision
    expression: >-
      case when accounts__frozen or prediction > 0.7 then 'decline'
      when length(reasons) > 0 then 'review' else 'approve' end
---
kind: Monitor
name: fraud_drift
deployment: fraud
window: 30d
rows_min: 100
