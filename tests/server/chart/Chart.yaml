apiVersion: v2
name: shop
version: 1.0.0
description: The kinds that charts commonly hold, for the test of Helm.
