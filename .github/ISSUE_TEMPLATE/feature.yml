name: Feature request
description: Suggest something that Portolan does not do yet.
labels: [enhancement]
body:
- type: textarea
  id: problem
  attributes:
    label: What are you trying to do?
    description: Describe the task, and what prevents it today.
  validations:
    required: true
- type: textarea
  id: proposal
  attributes:
    label: Proposal
    description: Show the annotation, setting or command that you would like to use.
- type: textarea
  id: alternatives
  attributes:
    label: Alternatives
    description: List the workarounds that you tried. If `docs/contributing/decisions.md` rejects the idea, explain what is different in your case.
