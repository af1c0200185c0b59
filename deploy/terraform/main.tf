# Example: installs Covey on an existing Kubernetes cluster with the chart in ../helm. The namespace and the Secret with the
# certificates are created manually, as docs/operations/kubernetes.md shows, so that no key is in Terraform's state.
#     terraform apply -var image=registry.example.org/covey -var init=fraud     once
#     terraform apply -var image=registry.example.org/covey                     once the cluster is running

terraform {
  required_providers {
    helm = { source = "hashicorp/helm", version = "~> 3.1" }
  }
}

variable "image" {
  description = "The repository of the image built from deploy/Containerfile."
  type        = string
}

variable "init" {
  description = "The name of a new cluster; empty once it is running."
  type        = string
  default     = ""
}

variable "nodes" {
  description = "The number of nodes. Decommission and remove the last ones before you lower it."
  type        = number
  default     = 3
}

variable "namespace" {
  description = "The namespace, which has the Secret covey-tls."
  type        = string
  default     = "ml"
}

variable "kubeconfig" {
  description = "Path to the kubeconfig file."
  type        = string
  default     = "~/.kube/config"
}

provider "helm" {
  kubernetes = { config_path = var.kubeconfig }
}

resource "helm_release" "covey" {
  name      = "covey"
  namespace = var.namespace
  chart     = "${path.module}/../helm"
  # Pods are replaced one after the other, which takes as long as the cluster needs.
  wait = false
  values = [yamlencode({
    image     = { repository = var.image }
    init      = var.init
    nodes     = var.nodes
    tlsSecret = "covey-tls"
  })]
}

output "endpoint" {
  description = "The endpoint for clients inside Kubernetes."
  value       = "https://${helm_release.covey.name}.${var.namespace}.svc:7400"
}
